# Rails makes bigint keys, `t.integer` is a common way to refer to them, and `last` orders by id.
require "active_record"

$stdout.sync = true
ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV.fetch("PGDATABASE"))
ActiveRecord::Migration.verbose = false

class CreatePosts < ActiveRecord::Migration[6.1]
  def change
    create_table(:posts) { |t| t.string :title }
    create_table(:comments) { |t| t.integer :post_id }
    add_foreign_key :comments, :posts
  end
end

class AddSlugs < ActiveRecord::Migration[6.1]
  def change
    add_column :posts, :slug, :string
    rename_column :posts, :title, :headline
    execute "UPDATE posts SET slug = upper(headline)"
    rename_column :posts, :headline, :title
    add_index :posts, :slug, unique: true
    create_table(:likes) { |t| t.references :comment, null: false, foreign_key: true }
    execute "INSERT INTO likes (comment_id) SELECT id FROM comments"
  end
end

class Post < ActiveRecord::Base
  has_many :comments
end

class Comment < ActiveRecord::Base
  belongs_to :post
end

ActiveRecord::Migrator.new(:up, [CreatePosts.new("CreatePosts", 1)], ActiveRecord::SchemaMigration).migrate
puts "ready"
$stdin.each_line(chomp: true) do |step|
  if step == "migrated"
    ActiveRecord::Migrator.new(:up, [AddSlugs.new("AddSlugs", 2)], ActiveRecord::SchemaMigration).migrate
    Post.reset_column_information
    print Post.find_by!(slug: "INSTALLED").title, " ", Comment.joins("JOIN likes ON comment_id = comments.id").count, " "
  end
  Post.transaction { Post.create!(title: step).comments.create! }
  puts [Post.last.title, Comment.last.post.title, Post.count].join(" ")
end
